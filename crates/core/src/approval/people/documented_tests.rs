//! Checks the table of pairs in `docs/guides/people.md`.

use super::{target::Target, *};

const PAGE: &str = include_str!("../../../../../docs/guides/people.md");

/// `sam` is the subject of a principal, and `email: sam@a` is the claim of an opaque one.
fn login(issuer: &str, cell: &str) -> Actor {
    match cell.strip_prefix("email: ") {
        Some(address) => {
            Actor { claimed_names: [address].into_iter().collect(), ..login(issuer, "00u1") }
        }
        None => Actor::new(Principal::new(issuer, cell).unwrap(), None),
    }
}

#[test]
fn documented_pairs_have_their_answers() {
    let people = People::default();
    let rows: Vec<&str> = PAGE.lines().filter(|line| line.starts_with("| `")).collect();
    assert!(rows.len() > 5, "the table is missing");

    for row in rows {
        let cells: Vec<&str> = row.split('|').map(|cell| cell.trim().trim_matches('`')).collect();
        let ["", own, other, quorum, requester, stop, ""] = cells[..] else { panic!("{row}") };
        let person = login("corp", own);
        let name = OnBehalfOf::parse(other).unwrap();

        let answers = [
            people.are_same_person(&person, &login("partner", other)),
            people.mentions(&name, &person),
            Target::new(&name, &people).reaches(&person, None),
        ];

        let answers = answers.map(|answer| if answer { "yes" } else { "no" });
        assert_eq!(answers, [quorum, requester, stop], "{row}");
    }
}
