//! Tests of the permissions to create, use and view a consumer.

use raftlog_consumer_model::calls::{Request, Response};
use raftlog_proto::v1::consumer_start::At;
use raftlog_proto::v1::{ConsumerCaller, ConsumerSettings, ListConsumersRequest};

use crate::rig::{ConsumerFixture, defaults, filtered, leases_of, outcome};

/// A client that may consume these prefixes. The empty prefix stands for a rule without any.
fn caller(name: &str, prefixes: &[&str]) -> ConsumerCaller {
    ConsumerCaller {
        name: name.into(),
        consumes_all: prefixes == [""],
        prefixes: prefixes
            .iter()
            .filter(|it| !it.is_empty())
            .map(ToString::to_string)
            .collect(),
        namespace: "shop".into(),
        ..Default::default()
    }
}

fn owned_by(owner: &str) -> ConsumerSettings {
    ConsumerSettings {
        owner: Some(owner.into()),
        ..filtered(&[], &["acme/"])
    }
}

fn verdict(is_allowed: bool) -> &'static str {
    if is_allowed { "OK" } else { "FORBIDDEN" }
}

#[test]
fn a_client_creates_only_what_it_may_read_and_name() {
    for (prefixes, name, settings, is_allowed) in [
        (&[""][..], "new", defaults(), true),
        (&[], "new", defaults(), false),
        (&["acme/"], "new", defaults(), false),
        (&["acme/"], "new", filtered(&["acme/1"], &["acme/"]), true),
        (&["acme/"], "new", filtered(&[], &["acme"]), false),
        (&["acme/"], "new", filtered(&["other"], &["acme/"]), false),
        (&["acme/", "o"], "new", filtered(&["other"], &["acme/"]), true),
        (&[""], "new", owned_by("ann"), true),
        (&[""], "new", owned_by("bob"), false),
        (&[""], "shop.new", defaults(), true),
        (&[""], "bank.shop", defaults(), false),
    ] {
        let mut fixture = ConsumerFixture::with("", defaults());
        fixture.caller = caller("ann", prefixes);
        fixture.name = name.into();
        let seen = (
            outcome(fixture.declare(settings.clone())),
            fixture.stored().is_some(),
        );
        assert_eq!(
            seen,
            (verdict(is_allowed), is_allowed),
            "{prefixes:?} {name} {settings:?}"
        );
    }
}

#[test]
fn every_call_checks_the_owner_and_the_filter() {
    for (caller, uses, views) in [
        (caller("ann", &["acme/"]), true, true),
        (caller("ann", &["acme/x"]), false, false),
        (caller("ann", &[]), false, false),
        (caller("bob", &[""]), false, false),
        (
            ConsumerCaller {
                views_all: true,
                ..caller("bob", &[""])
            },
            false,
            true,
        ),
        (
            ConsumerCaller {
                views_all: true,
                ..caller("ann", &[])
            },
            false,
            true,
        ),
        (
            ConsumerCaller {
                admin: true,
                ..caller("bob", &[])
            },
            true,
            true,
        ),
    ] {
        let mut fixture = ConsumerFixture::with("", owned_by("ann"));
        fixture.caller = caller.clone();
        for request in [fixture.get_request(), Request::Queues(fixture.list_request())] {
            assert_eq!(outcome(fixture.call(request)), verdict(views), "{caller:?}");
        }
        let listed = fixture.call(Request::List(ListConsumersRequest::default()));
        assert_eq!(
            matches!(listed, Ok(Response::List(list)) if !list.consumers.is_empty()),
            views
        );
        let differs = if uses { "CONSUMER_DIFFERS" } else { "FORBIDDEN" };
        assert_eq!(
            outcome(fixture.declare(filtered(&[], &["acme/x"]))),
            differs,
            "{caller:?}"
        );
        for request in [
            fixture.declare_request(defaults()),
            fixture.pull_request(1, 1, 0),
            fixture.ack_request(Vec::new()),
            fixture.retry_request(&[]),
            fixture.drop_request(&[1]),
            fixture.reset_request(At::New(true)),
            fixture.delete_request(),
        ] {
            assert_eq!(
                outcome(fixture.call(request.clone())),
                verdict(uses),
                "{caller:?} {request:?}"
            );
        }
    }
}

#[test]
fn an_owner_cannot_widen_or_give_away_its_consumer_and_its_pulls_end_with_its_ownership() {
    let mut fixture = ConsumerFixture::with("", owned_by("ann"));
    let admin = std::mem::replace(&mut fixture.caller, caller("ann", &["acme/"]));
    for settings in [owned_by("bob"), filtered(&[], &[]), filtered(&[], &["a"])] {
        assert_eq!(
            outcome(fixture.call(fixture.update_request(settings))),
            "FORBIDDEN"
        );
    }
    let pull = fixture.send(fixture.pull_request(1, 1, 20_000));
    fixture.caller = admin;
    fixture.declare(owned_by("bob")).unwrap();
    fixture.append("acme/1");
    assert_eq!(leases_of(fixture.await_response(pull)), []);
}

/// A client with these names in its certificate, of which the rules have `in_rules`.
fn certificate(names: &[&str], in_rules: &[&str]) -> ConsumerCaller {
    ConsumerCaller {
        certificate_names: names.iter().map(ToString::to_string).collect(),
        names_in_rules: in_rules.iter().map(ToString::to_string).collect(),
        ..caller(names[0], &[""])
    }
}

#[test]
fn an_owner_has_the_names_that_the_rules_know_its_creator_by() {
    let by_uri = certificate(&["cn:w", "uri:a", "dns:pod-1"], &["uri:a"]);
    let by_common_name = certificate(&["cn:w", "dns:pod-1"], &["cn:w"]);
    let with_comma = certificate(&["cn:w", "uri:a,uri:b"], &["uri:a,uri:b"]);
    for (creator, other, is_allowed) in [
        (&by_uri, certificate(&["cn:w", "uri:b"], &["uri:b"]), false),
        (&by_uri, certificate(&["cn:x", "uri:a"], &["uri:a"]), false),
        (&by_uri, certificate(&["cn:w,uri:a"], &["cn:w,uri:a"]), false),
        (&by_uri, by_common_name.clone(), false),
        (
            &by_uri,
            certificate(&["cn:w", "uri:a", "dns:pod-2"], &["uri:a"]),
            true,
        ),
        (&by_uri, certificate(&["cn:w", "uri:a"], &["cn:w"]), true),
        (
            &by_common_name,
            certificate(&["cn:w", "dns:pod-2"], &["cn:w"]),
            true,
        ),
        (
            &with_comma,
            certificate(&["cn:w", "uri:a", "uri:b"], &["uri:a"]),
            false,
        ),
        (&with_comma, with_comma.clone(), true),
    ] {
        let mut fixture = ConsumerFixture::with("", defaults());
        fixture.name = "new".into();
        fixture.caller = creator.clone();
        // A client that names its submitter shares nothing by that.
        fixture.declare(owned_by("cn:w")).unwrap();
        fixture.caller = other.clone();
        assert_eq!(
            outcome(fixture.declare(defaults())),
            verdict(is_allowed),
            "{creator:?} {other:?}"
        );
    }
}
