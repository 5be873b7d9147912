//! The one parser of names, and the forms in which the rules compare them.

use percent_encoding::percent_decode_str;

use crate::approval::case_fold::fold;

/// Characters that end a path, as in `system:sam`, `CORP\sam`, `people/sam` and `auth0|sam`.
pub(super) const SEPARATORS: [char; 4] = [':', '\\', '/', '|'];

/// The parts of a name: `auth0|sam+ci@corp.example` has the path `auth0|`, the mailbox `sam`, the
/// tag `+ci` and the domain `corp.example`. Any text is a name, if only a mailbox.
#[derive(Clone, Copy, Debug)]
pub(super) struct Name<'a> {
    pub(super) text: &'a str,
    pub(super) path: &'a str,
    pub(super) mailbox: &'a str,
    pub(super) tag: &'a str,
    pub(super) domain: Option<&'a str>,
}

impl<'a> Name<'a> {
    /// The `@` of `@sam` starts no domain, and the `+` of a phone number starts no tag.
    pub(super) fn parse(text: &'a str) -> Self {
        let (local, domain) = match text.rsplit_once('@') {
            Some((local, domain)) if !local.is_empty() => (local, Some(domain)),
            Some(_) | None => (text, None),
        };
        let mut signs = local.match_indices('+').map(|(at, _)| at);
        let tag_start = signs.find(|at| *at > 0 && !local[..*at].ends_with(SEPARATORS));
        let (untagged, tag) = local.split_at(tag_start.unwrap_or(local.len()));
        let (path, mailbox) = untagged.split_at(untagged.rfind(SEPARATORS).map_or(0, |at| at + 1));
        Self { text, path, mailbox, tag, domain }
    }

    /// In `matrix:@sam:corp.example`, a user follows the `@`.
    pub(super) fn is_address(self) -> bool {
        self.domain.is_some_and(|domain| !domain.is_empty()) && !self.local().ends_with(':')
    }

    /// The name without its domain.
    pub(super) fn local(self) -> &'a str {
        &self.text[..self.path.len() + self.mailbox.len() + self.tag.len()]
    }

    /// An address without its tag and domain. Other names, such as `c++bot`, stay complete.
    pub(super) fn account(self) -> &'a str {
        let local = self.local();
        if self.domain.is_some() { &local[..local.len() - self.tag.len()] } else { local }
    }

    /// A provider can append its own domain to an address.
    fn without_domains(self) -> Self {
        if self.domain.is_some() { Self::parse(self.local()).without_domains() } else { self }
    }

    /// The forms by which a text can mention the name: verbatim, and then without its path, its
    /// domain and its tag.
    pub(super) fn short_forms(self) -> [&'a str; 4] {
        let last = self.text.rsplit(SEPARATORS).next().unwrap_or(self.text);
        let bare = Self::parse(last).without_domains();
        [self.text, last, bare.text, bare.mailbox]
    }

    /// The name without the parts that many people share: `sam` in `sam+ci@corp.example`,
    /// `spiffe://corp.example/people/sam`, `@sam:corp.example` and `sam.corp.example`.
    pub(super) fn personal_part(self) -> &'a str {
        if let Some((user, _server)) = self.text.strip_prefix('@').and_then(|id| id.split_once(':'))
        {
            return user;
        }
        let bare = self.without_domains().text.trim_start_matches('@').trim_end_matches(SEPARATORS);
        let [.., mailbox] = Self::parse(bare).short_forms();
        let is_host_name =
            mailbox == self.text && !mailbox.contains(' ') && mailbox.matches('.').count() > 1;
        if is_host_name { mailbox.split('.').next().unwrap_or(mailbox) } else { mailbox }
    }
}

/// A name, folded: complete, without its domain, and without its tag too.
pub(super) fn variants(name: &str) -> Vec<String> {
    let folded = fold(name);
    let name = Name::parse(&folded);
    distinct([name.text, name.local(), name.account()]).map(str::to_owned).collect()
}

/// Skips the forms of a name that equal the one before. Most names have only one form.
pub(super) fn distinct<const N: usize>(forms: [&str; N]) -> impl Iterator<Item = &str> {
    (0..N).filter(move |&at| at == 0 || forms[at] != forms[at - 1]).map(move |at| forms[at])
}

/// The addresses that a text wraps or encodes, folded. Each of these is `sam@a.example`:
/// `live.com#sam@a.example`, `CORP\sam@a.example`, `"sam"@a.example`, `sam%40a.example`, and
/// `sam_a.example#EXT#@b.example`, which is a guest in Entra ID.
pub(super) fn unwrapped_addresses(text: &str) -> Vec<String> {
    if text.is_ascii() && !text.contains(['@', '%']) {
        return Vec::new();
    }
    let folded = fold(text);
    let decoded = fold(&percent_decode_str(&folded).decode_utf8_lossy()).replace('"', "");
    // Unlike `split_names`, this keeps `o'brien` apart from `d'brien`.
    let words = decoded.split(|c: char| c.is_whitespace() || "<>()[],;".contains(c));
    words.filter_map(plain_address).filter(|address| *address != folded).collect()
}

fn plain_address(word: &str) -> Option<String> {
    let name = Name::parse(word.trim_matches(['\'', '.']));
    let domain = name.domain.filter(|_| name.is_address())?;
    let guest = name.local().strip_suffix("#ext#").and_then(|home| home.rsplit_once('_'));
    let (local, domain) = guest.unwrap_or((name.local(), domain));

    let name = Name::parse(local);
    let mailbox = name.mailbox.rsplit(['#', '=']).next()?.trim_end_matches('\'');
    (!mailbox.is_empty()).then(|| format!("{mailbox}{}@{domain}", name.tag))
}

/// Folds a string and collapses white space to single spaces.
pub(super) fn normalize(text: &str) -> String {
    fold(text).split_whitespace().collect::<Vec<_>>().join(" ")
}

/// A text without the tags of its addresses.
pub(super) fn without_tags(text: &str) -> String {
    let words = text.split_whitespace().map(Name::parse).map(|name| match name.domain {
        Some(domain) => format!("{}@{domain}", name.account()),
        None => name.text.to_owned(),
    });
    words.collect::<Vec<_>>().join(" ")
}

/// Splits a text at the characters that surround a name, as in `Sam <sam@corp.example>`.
pub(super) fn split_names(text: &str) -> impl Iterator<Item = &str> {
    text.split(|c: char| c.is_whitespace() || "<>()[]\"',;".contains(c))
}

/// The part in angle brackets of `Sam <sam@corp.example>`.
pub(super) fn bracketed(text: &str) -> Option<&str> {
    text.split_once('<')?.1.strip_suffix('>')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn name_is_split_into_path_mailbox_tag_and_domain() {
        for (text, parts, domain) in [
            ("auth0|sam+ci@corp.example", ["auth0|", "sam", "+ci"], Some("corp.example")),
            ("sam+a/b@corp.example", ["", "sam", "+a/b"], Some("corp.example")),
            ("spiffe://corp.example/sam", ["spiffe://corp.example/", "sam", ""], None),
            ("sms|+49151@sms.example", ["sms|", "+49151", ""], Some("sms.example")),
            ("@sam", ["", "@sam", ""], None),
            ("", ["", "", ""], None),
        ] {
            let name = Name::parse(text);
            assert_eq!(
                ([name.path, name.mailbox, name.tag], name.domain),
                (parts, domain),
                "{text}"
            );
        }
    }
}
