//! Assigns approvers to the required groups.

/// How many entries of `groups` are represented by distinct people. A group can occur several
/// times. Each person counts for one entry, so this is the size of a maximum matching. `persons`
/// has the groups of each person.
pub(super) fn count_represented<G: PartialEq>(groups: &[G], persons: &[Vec<&G>]) -> usize {
    /// Assigns a person to a group, reassigning others if necessary, and returns whether that was
    /// possible. `assigned` has the group that each person represents so far.
    fn assign<'a, G: PartialEq>(
        group: &'a G,
        persons: &[Vec<&G>],
        assigned: &mut [Option<&'a G>],
        tried: &mut [bool],
    ) -> bool {
        for (index, person) in persons.iter().enumerate() {
            if tried[index] || !person.contains(&group) {
                continue;
            }
            tried[index] = true;
            let is_free = match assigned[index] {
                // The person represents another group, so try to assign somebody else to that one.
                Some(other_group) => assign(other_group, persons, assigned, tried),
                None => true,
            };
            if is_free {
                assigned[index] = Some(group);
                return true;
            }
        }
        false
    }

    let mut assigned = vec![None; persons.len()];
    let mut represented = 0;
    for group in groups {
        let mut tried = vec![false; persons.len()];
        if assign(group, persons, &mut assigned, &mut tried) {
            represented += 1;
        }
    }
    represented
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_group_needs_a_person_of_its_own() {
        let [finance, security, legal] = ["finance", "security", "legal"];
        let both = [finance, security];
        let all = [finance, security, legal];

        for (groups, persons, expected) in [
            (&[][..], vec![], true),
            (&both, vec![vec![&finance], vec![&security]], true),
            (&both, vec![vec![&finance, &security]], false),
            (&both, vec![vec![&finance], vec![&finance]], false),
            // The first person can represent the other group.
            (&both, vec![vec![&finance, &security], vec![&finance]], true),
            (&all, vec![vec![&finance, &security], vec![&finance, &legal], vec![&finance]], true),
            (&all, vec![vec![&finance, &security], vec![&legal], vec![&legal]], false),
        ] {
            let filled = count_represented(groups, &persons);
            assert_eq!(filled == groups.len(), expected, "{groups:?} {persons:?}");
        }
    }
}
