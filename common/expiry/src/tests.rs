use super::*;

fn rules(text: &str) -> Result<ExpiryRules, InvalidExpiryRule> {
    ExpiryRules::parse(&text.split_whitespace().collect::<Vec<_>>())
}

#[test]
fn rules_survive_their_text() {
    let parsed = rules("m/=24h..2d a=b,c/=90s z=1500ms").unwrap();
    assert_eq!(parsed.texts(), ["a=b,c/=90s", "m/=1d..2d", "z=1500ms"]);
    assert_eq!(ExpiryRules::parse(&parsed.texts()), Ok(parsed));
}

#[test]
fn mistakes_in_rules_are_rejected() {
    let too_many: Vec<_> = (0..=RULES_MAX).map(|number| format!("{number}/=1d")).collect();
    for (text, expected) in [
        ("jobs/", InvalidExpiryRule::NoAge),
        ("jobs/=7", InvalidExpiryRule::MalformedAge("7".into())),
        ("jobs/=1d..", InvalidExpiryRule::MalformedAge(String::new())),
        ("jobs/=0s", InvalidExpiryRule::AgeOutOfRange),
        ("jobs/=2d..1d", InvalidExpiryRule::AgesReversed),
        ("jobs/=1d..2d,metrics/=1d", InvalidExpiryRule::SeveralRules),
        ("=7d", InvalidExpiryRule::EmptyPrefix),
        ("$erase=7d", InvalidExpiryRule::ReservedPrefix),
        (
            "a/b=1d b=1d a/=2d",
            InvalidExpiryRule::Overlap("a/".into(), "a/b".into()),
        ),
        (&too_many.join(" "), InvalidExpiryRule::TooMany(65)),
    ] {
        assert_eq!(rules(text), Err(expected), "{text}");
    }
}
