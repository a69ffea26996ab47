# A rule for ast-grep, so that a new kind of entry does not compile until every decision about entries covers it.
# Clippy's wildcard_enum_match_arm cannot be limited to one type, and accepts `if let` and `matches!`.
id: payload-matches
language: rust
severity: error
message: "this would accept a new variant of Payload unseen: use a match that names every variant"
ignores: ["**/tests.rs", "*/**/tests/**"]

utils:
  variant:
    any:
      - regex: '\bPayload::'
      - regex: '\bSelf::'
        inside: { kind: impl_item, stopBy: end, has: { field: type, regex: ^Payload$ } }

rule:
  any:
    # An arm such as `_`, `other`, `Some(_)` or `None | Some(_)`.
    - kind: match_pattern
      not: { matches: variant }
      regex: '\b[_a-z]'
      inside:
        kind: match_arm
        inside:
          kind: match_block
          has: { kind: match_arm, has: { field: pattern, matches: variant } }
    - any: [{ kind: let_condition }, { kind: let_declaration }]
      has: { field: pattern, matches: variant }
    - kind: macro_invocation
      regex: '\bmatches!'
      matches: variant
  not:
    inside: { kind: mod_item, stopBy: end, has: { field: name, regex: ^tests$ } }
