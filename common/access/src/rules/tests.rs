//! Access files, and what they allow.

use super::*;

const FILE: &str = "
anonymous: [read]
rules:
  - {who: {serviceAccount: shop/checkout}, may: [submit]}
  - {who: {commonName: ops}, may: [admin]}
  - {who: {uri: 'spiffe://shop/backup'}, may: [backup, consume]}
";

fn certificate(common_name: &str, uri: &str) -> CallerIdentity {
    CallerIdentity::Certificate {
        common_name: Some(common_name.to_owned()),
        dns_names: Vec::new(),
        uris: vec![uri.to_owned()],
        organizations: Vec::new(),
    }
}

#[test]
fn permissions_follow_from_any_name_of_an_identity() {
    let rules = AccessFile::parse(FILE).unwrap().rules().unwrap().unwrap();
    let checkout = CallerIdentity::ServiceAccount("shop/checkout".to_owned());
    for (identity, permission, allowed) in [
        (CallerIdentity::Anonymous, Permission::Read, true),
        (CallerIdentity::Anonymous, Permission::Submit, false),
        (checkout.clone(), Permission::Submit, true),
        (checkout.clone(), Permission::Read, true),
        (checkout, Permission::Admin, false),
        (certificate("ops", "x"), Permission::Backup, true),
        (
            certificate("other", "spiffe://shop/backup"),
            Permission::Backup,
            true,
        ),
        (certificate("shop/checkout", "x"), Permission::Submit, false),
        (CallerIdentity::Member, Permission::Admin, true),
    ] {
        let checked = rules.check(&identity, permission, "X", || LimitedClientAccess::Nothing);
        assert_eq!(checked.is_ok(), allowed, "{identity} {permission}: {checked:?}");
    }
}

#[test]
fn consume_counts_only_together_with_read() {
    let worker = certificate("worker", "spiffe://shop/backup");
    for (file, lacks) in [
        (FILE.to_owned(), None),
        (FILE.replace("[read]", "[]"), Some("permission read")),
        (FILE.replace(", consume", ""), Some("permission consume")),
    ] {
        let rules = AccessFile::parse(&file).unwrap().rules().unwrap().unwrap();
        match (
            rules.check(&worker, Permission::Consume, "Pull", || {
                LimitedClientAccess::Nothing
            }),
            lacks,
        ) {
            (Ok(None), None) => {}
            (Err(AccessRejection::Forbidden(text)), Some(lacks)) if text.contains(lacks) => {}
            (checked, _) => panic!("{file}: {checked:?}"),
        }
    }
}

#[test]
fn refusals_name_the_rule_that_would_allow_the_call() {
    let rules = AccessFile::parse("rules: []").unwrap().rules().unwrap().unwrap();
    let checked = rules.check(
        &certificate("a\nb", "x"),
        Permission::Submit,
        "OpenSession",
        || LimitedClientAccess::Nothing,
    );
    let Err(AccessRejection::Forbidden(text)) = checked else {
        panic!("{checked:?}");
    };
    assert!(
        text.contains(r#"{who: {commonName: "a\nb"}, may: [submit]}"#),
        "{text}"
    );
    let checked = rules.check(
        &CallerIdentity::Anonymous,
        Permission::Submit,
        "OpenSession",
        || LimitedClientAccess::Nothing,
    );
    assert!(
        matches!(checked, Err(AccessRejection::Unauthenticated(_))),
        "{checked:?}"
    );
}

#[test]
fn removal_of_the_last_rule_grants_nothing() {
    for text in [
        "rules:\n  # - {who: {uri: a}, may: [read]}\n",
        "anonymous:",
        "rules: null",
    ] {
        let rules = AccessFile::parse(text).unwrap().rules().unwrap().expect(text);
        assert!(!rules.allow_anonymous(Permission::Read), "{text}");
    }
}

#[test]
fn file_without_rules_only_sets_modes() {
    for text in ["{}", "peers: allow", "{clients: require}"] {
        assert_eq!(AccessFile::parse(text).unwrap().rules().unwrap(), None, "{text}");
    }
    assert_eq!(
        AccessFile::parse("peers: prefer").unwrap().peers,
        Some(TlsMode::Prefer)
    );
}

#[test]
fn files_that_would_permit_something_else_are_refused() {
    for (text, why) in [
        ("", "empty"),
        ("# rules: []\n", "empty"),
        ("---\n", "empty"),
        ("\u{feff}", "empty"),
        ("null", "empty"),
        ("anonymus: []", "anonymus"),
        ("anonymous: [write]", "write"),
        ("rules: [{who: {}, may: []}]", "exactly one"),
        ("rules: [{who: {uri: a, dnsName: b}, may: []}]", "exactly one"),
        (
            "rules: [{who: {serviceAccount: checkout}, may: []}]",
            "NAMESPACE/NAME",
        ),
        ("rules: [{who: {uri: a}, may: [read], keys: [orders/]}]", "keys"),
        (
            "rules: [{who: {uri: a}, may: [read], prefixes: []}]",
            "no prefixes",
        ),
        (
            "rules: [{who: {uri: a}, may: [read], prefixes: null}]",
            "no prefixes",
        ),
        (
            "rules:\n- who: {uri: a}\n  may: [read]\n  prefixes:\n",
            "no prefixes",
        ),
        (
            "rules: [{who: {uri: a}, may: [read], prefixes: [a/, '']}]",
            "an empty one",
        ),
        (
            "rules: [{who: {uri: a}, may: [read, admin], prefixes: [a/]}]",
            "permission admin",
        ),
        (
            "rules: [{who: {uri: a}, may: [backup], prefixes: [a/]}]",
            "permission backup",
        ),
        ("rules: [{who: {uri: a}, may: [read], prefix: [a/]}]", "prefix"),
        ("peers: sometimes", "sometimes"),
        ("revoked: [{commonName: a}]", "no rules"),
        ("{rules: [], revoked: [{}]}", "item 1 of revoked"),
        ("{rules: [], revoked: [{organization: a}]}", "one client"),
        ("{rules: [], revoked: [{serviceAccount: a/*}]}", "one client"),
        ("{rules: [], revoked: [{serviceAccount: a}]}", "one client"),
    ] {
        let error = AccessFile::parse(text)
            .and_then(|file| file.rules())
            .unwrap_err()
            .to_string();
        assert!(error.contains(why) && !error.contains('\n'), "{text}: {error}");
    }
}

const SHARED: &str = "
rules:
  - {who: {commonName: acme}, may: [submit, read], prefixes: [acme/, shared/acme/]}
  - {who: {uri: worker}, may: [consume], prefixes: [acme/orders/, shared/, other/]}
  - {who: {uri: everything}, may: [consume]}
  - {who: {uri: auditor}, may: [read]}
";

fn shared() -> AccessRules {
    AccessFile::parse(SHARED).unwrap().rules().unwrap().unwrap()
}

#[test]
fn rules_add_up_and_consuming_needs_both_permissions_for_a_subject() {
    for (uri, reads_other, consumes) in [
        ("x", false, &[][..]),
        ("worker", false, &["acme/orders/", "shared/acme/"]),
        ("everything", false, &["acme/", "shared/acme/"]),
        ("auditor", true, &[]),
    ] {
        let granted = shared().granted(&certificate("acme", uri));
        assert!(granted.covers(Permission::Submit, "acme/1") && !granted.covers(Permission::Submit, "acme"));
        assert_eq!(granted.covers(Permission::Read, "other/1"), reads_other, "{uri}");
        assert_eq!(granted.prefixes(&TO_CONSUME), consumes, "{uri}");
    }
}

#[test]
fn a_limited_client_passes_only_where_the_table_says_so() {
    use Permission::{Admin, Consume, Read, Submit};
    let to_consume = "{who: {commonName: acme}, may: [consume, read], prefixes: [shared/acme/]}";
    for (uri, needed, gets, expected) in [
        ("x", Submit, LimitedClientAccess::OwnSubjects, Ok(true)),
        ("auditor", Submit, LimitedClientAccess::OwnSubjects, Ok(true)),
        ("auditor", Read, LimitedClientAccess::Nothing, Ok(false)),
        ("worker", Read, LimitedClientAccess::OwnConsumers, Ok(false)),
        (
            "x",
            Read,
            LimitedClientAccess::Nothing,
            Err("{who: {commonName: acme}, may: [read]}"),
        ),
        ("x", Admin, LimitedClientAccess::OwnSubjects, Err("may: [admin]}")),
        ("x", Read, LimitedClientAccess::OwnConsumers, Err(to_consume)),
        ("x", Consume, LimitedClientAccess::OwnConsumers, Err(to_consume)),
    ] {
        match (
            shared().check(&certificate("acme", uri), needed, "X", || gets),
            expected,
        ) {
            (Ok(granted), Ok(is_limited)) if granted.is_some() == is_limited => {}
            (Err(AccessRejection::Forbidden(text)), Err(rule)) if text.contains(rule) => {}
            (checked, _) => panic!("{uri} {needed} {gets:?}: {checked:?}"),
        }
    }
}

#[test]
fn rules_that_allow_more_or_less_than_they_seem_to_get_a_warning() {
    for (text, expected) in [
        (SHARED.to_owned(), None),
        (
            SHARED.replace("other/", "tenant1"),
            Some("rule 2 has the prefix tenant1, which also matches tenant10"),
        ),
        (SHARED.replace("other/", "'acme/*'"), Some("not wildcards")),
        (SHARED.replace("other/", "'acme/>'"), Some("not wildcards")),
        (
            format!("{SHARED}anonymous: [read]"),
            Some("rule 1 does not limit the permission read"),
        ),
        (
            SHARED.replace("everything", "worker"),
            Some("rule 2 does not limit the permission consume"),
        ),
    ] {
        let file = AccessFile::parse(&text).unwrap();
        let warnings = file.warnings(&file.rules().unwrap().unwrap());
        assert_eq!(warnings.len(), usize::from(expected.is_some()), "{warnings:?}");
        assert!(
            expected.is_none_or(|words| warnings[0].contains(words)),
            "{warnings:?}"
        );
    }
}

#[test]
fn rule_with_the_reserved_prefix_allows_filters_with_it() {
    let file = r#"rules: [{who: {commonName: a}, may: [read], prefixes: ["$"]}]"#;
    let rules = AccessFile::parse(file).unwrap().rules().unwrap().unwrap();
    let granted = rules.granted(&certificate("a", "x"));
    for (text, is_covered) in [("$erase", true), ("$tick", true), ("$", true), ("a", false)] {
        assert_eq!(granted.covers(Permission::Read, text), is_covered, "{text}");
    }
}

#[test]
fn a_schedule_needs_the_permission_for_its_subject() {
    let file = r#"rules: [{who: {commonName: a}, may: [submit], prefixes: ["$", "a/", "b#"]}]"#;
    let rules = AccessFile::parse(file).unwrap().rules().unwrap().unwrap();
    let granted = rules.granted(&certificate("a", "x"));
    for (text, is_covered) in [
        ("$schedule/a/1#x", true),
        ("$schedule/a/", true),
        ("$schedule/b#1#x", true),
        ("$schedule/b#x", false),
        ("$schedule/b#", false),
        ("$schedule/c#x", false),
        ("$schedule/", false),
    ] {
        assert_eq!(granted.covers(Permission::Submit, text), is_covered, "{text}");
    }
}

const GROUPS: &str = "
tokens: {audience: raftlog.io/shop/events}
rules:
  - {who: {serviceAccount: shop/*}, may: [submit, read, consume]}
  - {who: {serviceAccount: acme/*}, may: [read], prefixes: [acme/]}
  - {who: {organization: applications}, may: [submit, read, consume]}
  - {who: {organization: acme}, may: [submit], prefixes: [acme/]}
  - {who: {commonName: lost}, may: [admin]}
revoked: [{commonName: lost}, {uri: stolen}, {serviceAccount: shop/old}]
";

fn rules_of(text: &str) -> AccessRules {
    AccessFile::parse(text).unwrap().rules().unwrap().unwrap()
}

fn account(name: &str) -> CallerIdentity {
    CallerIdentity::ServiceAccount(name.to_owned())
}

fn in_group(group: &str, common_name: &str, uris: &[&str]) -> CallerIdentity {
    CallerIdentity::Certificate {
        common_name: Some(common_name.to_owned()),
        dns_names: Vec::new(),
        uris: uris.iter().map(ToString::to_string).collect(),
        organizations: vec!["other".to_owned(), group.to_owned()],
    }
}

#[test]
fn groups_grant_permissions_to_their_members_only() {
    let rules = rules_of(GROUPS);
    for (identity, permission, subject, allowed) in [
        (account("shop/checkout"), Permission::Submit, "a", true),
        (account("shop/checkout"), Permission::Admin, "a", false),
        (account("shop2/checkout"), Permission::Read, "a", false),
        (account("shop/events-console"), Permission::Read, "a", false),
        (account("shop/other-console"), Permission::Read, "a", true),
        (account("acme/x"), Permission::Read, "acme/1", true),
        (account("acme/x"), Permission::Read, "a", false),
        (in_group("applications", "a", &[]), Permission::Submit, "a", true),
        (in_group("applications", "a", &[]), Permission::Admin, "a", false),
        (
            in_group("shop", "applications", &[]),
            Permission::Read,
            "a",
            false,
        ),
        (in_group("acme", "a", &[]), Permission::Submit, "acme/1", true),
        (in_group("acme", "a", &[]), Permission::Submit, "a", false),
        // Certificates without a name could be neither told apart nor revoked.
        (in_group("applications", "", &[]), Permission::Read, "a", false),
    ] {
        let covers = rules.granted(&identity).covers(permission, subject);
        assert_eq!(covers, allowed, "{identity:?} {permission} {subject}");
    }
}

#[test]
fn a_member_of_a_group_stays_itself() {
    let rules = rules_of(GROUPS);
    let [ann, bob] = ["ann", "bob"].map(|name| in_group("applications", name, &[]));
    assert_ne!(ann.as_owner(), bob.as_owner());
    assert_eq!(ann.as_owner(), in_group("acme", "ann", &[]).as_owner());
    assert_eq!(certificate_names(&ann), ["cn:ann"]);
    assert_eq!(rules.names_to_consume(&ann), [""; 0]);
    let workload = in_group("applications", "workload", &["spiffe://a"]);
    assert_eq!(rules.names_to_consume(&workload), ["uri:spiffe://a"]);
    let proposed = rules.granted(&ann).advice(&[Permission::Admin], "");
    assert_eq!(
        proposed,
        "the access rule {who: {commonName: ann}, may: [admin]} would allow it; have a rule for shop/* in spec.access.rules too, or that \
         namespace loses its access"
    );
}

#[test]
fn a_revoked_client_has_no_permission_whatever_matches_it() {
    let rules = rules_of(&format!("{GROUPS}anonymous: [read]"));
    for (identity, item) in [
        (in_group("applications", "lost", &[]), "{commonName: lost}"),
        (in_group("acme", "a", &["stolen"]), "{uri: stolen}"),
        (account("shop/old"), "{serviceAccount: shop/old}"),
    ] {
        for permission in [Permission::Read, Permission::Submit] {
            let checked = rules.check(&identity, permission, "X", || LimitedClientAccess::OwnSubjects);
            assert!(
                matches!(&checked, Err(AccessRejection::Forbidden(why)) if why.contains(item)),
                "{checked:?}"
            );
            assert!(!rules.of(&identity).include(permission));
            assert!(!rules.granted(&identity).covers(permission, "acme/1"));
        }
    }
}

#[test]
fn rules_about_namespaces_that_mislead_get_a_warning() {
    for (rule, why) in [
        (
            "{who: {serviceAccount: shop/web-*}, may: [read]}",
            "only as NAMESPACE/*",
        ),
        (
            "{who: {serviceAccount: '*/*'}, may: [read]}",
            "only as NAMESPACE/*",
        ),
        (
            "{who: {serviceAccount: shop/a}, may: [read], prefixes: [a/]}",
            "does not limit",
        ),
    ] {
        let text = format!("rules: [{{who: {{serviceAccount: shop/*}}, may: [read]}}, {rule}]");
        let warnings = AccessFile::parse(&text).unwrap().warnings(&rules_of(&text));
        assert!(
            matches!(&warnings[..], [only] if only.contains(why)),
            "{warnings:?}"
        );
    }
}

#[test]
fn advice_keeps_the_default_rule_of_a_raft_cluster() {
    let namespace = "{who: {serviceAccount: shop/*}, may: [submit, read, consume]}";
    let archiver = "{who: {serviceAccount: shop/demo-archive}, may: [read, backup]}";
    let written = "{who: {serviceAccount: shop/checkout}, may: [erase]}";
    for (list, may_be_default) in [
        (namespace.to_owned(), true),
        (format!("{namespace}, {archiver}"), true),
        (namespace.replace("shop", "bank"), false),
        (written.to_owned(), false),
    ] {
        let rules = rules_of(&format!(
            "rules: [{list}]\ntokens: {{audience: raftlog.io/shop/demo}}"
        ));
        let advice = rules
            .granted(&account("billing/invoices"))
            .advice(&[Permission::Read], "");
        let rest = advice.strip_prefix(
            "the access rule {who: {serviceAccount: billing/invoices}, may: [read]} would allow it",
        );
        let kept = "; have a rule for shop/* in spec.access.rules too, or that namespace loses its access";
        assert_eq!(rest, Some(if may_be_default { kept } else { "" }), "{list}");
    }
}
