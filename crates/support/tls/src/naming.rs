//! The rule that derives the holder's name from a certificate.
//!
//! Releases before 0.2 used the first subject alternative name (SAN). Other tools often put a name there that many
//! holders share, so [`Naming::Auto`] looks further, and keeps the first SAN as an alias for existing accounts.

use std::net::IpAddr;

use crate::certificate::{AltName, NameKind, alt_names, common_name, parse};

/// Which field of a certificate names its holder.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Naming {
    /// The common name if it is also a SAN, else the first SAN that identifies a holder, else the common name.
    #[default]
    Auto,
    /// The subject's common name.
    CommonName,
    /// The first DNS SAN other than `localhost` or a wildcard.
    Dns,
    /// The first URI SAN, such as a SPIFFE id.
    Uri,
    /// The first email SAN.
    Email,
}

/// The names of a certificate's holder under one rule.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Holder {
    name: Option<String>,
    /// Names that apply only if they have an account, the preferred one first.
    aliases: Vec<String>,
}

impl Holder {
    /// Returns the holder's name, given which accounts exist, or `None` if the certificate lacks
    /// the field.
    pub fn name(&self, has_account: impl Fn(&str) -> bool) -> Option<&str> {
        self.aliases.iter().find(|it| has_account(it)).or(self.name.as_ref()).map(String::as_str)
    }
}

impl Naming {
    /// Applies the rule to a certificate in DER.
    #[must_use]
    pub fn holder(self, der: &[u8]) -> Holder {
        let (common_name, names) = fields(der);
        self.choose(common_name, &names)
    }

    fn choose(self, common_name: Option<String>, names: &[AltName]) -> Holder {
        let first = |kind| names.iter().find(|it| it.kind == kind && identifies(it));
        let name = match self {
            Self::Auto => return automatic(common_name, names),
            Self::CommonName => common_name,
            Self::Dns => first(NameKind::Dns).map(|it| it.text.clone()),
            Self::Uri => first(NameKind::Uri).map(|it| it.text.clone()),
            Self::Email => first(NameKind::Email).map(|it| it.text.clone()),
        };
        Holder { name, aliases: Vec::new() }
    }
}

/// Whether two certificates have the same holder under every rule.
pub(crate) fn is_same_holder(one: &[u8], other: &[u8]) -> bool {
    let rules = [Naming::Auto, Naming::CommonName, Naming::Dns, Naming::Uri, Naming::Email];
    let holders = |der| {
        let (common_name, names) = fields(der);
        rules.map(|rule| rule.choose(common_name.clone(), &names))
    };
    holders(one) == holders(other)
}

/// The common name and the SANs.
fn fields(der: &[u8]) -> (Option<String>, Vec<AltName>) {
    parse(der).map(|it| (common_name(&it), alt_names(&it).unwrap_or_default())).unwrap_or_default()
}

fn automatic(common_name: Option<String>, names: &[AltName]) -> Holder {
    let identifying = || names.iter().filter(|it| identifies(it)).map(|it| &it.text);
    let confirmed = identifying().find(|it| Some(*it) == common_name.as_ref());
    let first = names.first().map(|it| it.text.clone());
    let name = confirmed.or(identifying().next()).cloned().or(common_name).or(first.clone());
    let aliases = match first {
        Some(first) if name.as_ref() == Some(&first) => Vec::new(),
        // The holder's own account takes precedence over one that everybody could claim.
        Some(first) if is_loopback(&first) => name.iter().cloned().chain([first]).collect(),
        first => first.into_iter().collect(),
    };
    Holder { name, aliases }
}

/// Returns whether a SAN identifies its holder. Addresses and wildcards only say where it is
/// reached.
fn identifies(name: &AltName) -> bool {
    name.kind != NameKind::Ip && !name.text.starts_with("*.") && !is_loopback(&name.text)
}

fn is_loopback(name: &str) -> bool {
    ["localhost", "localhost.localdomain"].iter().any(|it| name.eq_ignore_ascii_case(it))
        || name.parse::<IpAddr>().is_ok_and(|address| address.is_loopback())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn name(rule: Naming, common_name: &str, names: &str, accounts: &str) -> String {
        let alt_name = |text: &str| {
            let kind = match text {
                _ if text.parse::<IpAddr>().is_ok() => NameKind::Ip,
                _ if text.contains("://") => NameKind::Uri,
                _ if text.contains('@') => NameKind::Email,
                _ => NameKind::Dns,
            };
            AltName { kind, text: text.to_owned() }
        };
        let names: Vec<_> = names.split_whitespace().map(alt_name).collect();
        let holder = rule.choose(Some(common_name.to_owned()).filter(|it| !it.is_empty()), &names);
        let has_account = |name: &str| accounts.split_whitespace().any(|it| it == name);
        holder.name(has_account).unwrap_or_default().to_owned()
    }

    #[test]
    fn the_default_rule_skips_shared_names_and_keeps_existing_accounts() {
        for (common_name, names, accounts, expected) in [
            ("shop", "", "", "shop"),
            ("shop", "localhost", "", "shop"),
            ("", "localhost 127.0.0.1 shop", "", "shop"),
            ("shop", "10.0.0.1", "shop", "shop"),
            ("shop", "*.pods.test", "", "shop"),
            ("shop", "gateway.test shop", "shop", "shop"),
            ("", "spiffe://test/shop", "", "spiffe://test/shop"),
            ("", "10.0.0.1", "", "10.0.0.1"),
            // A common name that no SAN confirms does not replace one.
            ("admin", "shop.test", "admin", "shop.test"),
            ("shop", "gateway.test shop", "shop gateway.test", "gateway.test"),
            ("shop", "10.0.0.1", "shop 10.0.0.1", "10.0.0.1"),
            ("shop", "localhost shop", "localhost", "localhost"),
            ("shop", "localhost shop", "localhost shop", "shop"),
        ] {
            assert_eq!(name(Naming::Auto, common_name, names, accounts), expected, "{names}");
        }
    }

    #[test]
    fn an_explicit_rule_uses_only_its_field() {
        let names = "localhost shop.test shop@test spiffe://test/shop";
        for (rule, expected) in [
            (Naming::CommonName, "shop"),
            (Naming::Dns, "shop.test"),
            (Naming::Email, "shop@test"),
            (Naming::Uri, "spiffe://test/shop"),
        ] {
            assert_eq!(name(rule, "shop", names, "localhost"), expected);
            assert_eq!(name(rule, "", "localhost", "localhost"), "");
        }
    }
}
