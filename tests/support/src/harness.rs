//! A harness for tests that need root or a tool. Rust's own can only pass or fail a test that has started; this one reports a test that
//! calls [`skip`](crate::requirements::skip) as ignored, with the reason.
//!
//! Give the target `harness = false`, call [`main!`](crate::main) in its root, and mark tests with [`test`](crate::test). Their output is not
//! captured.

use std::path::Path;
use std::process::ExitCode;
use std::time::Instant;
use std::{fs, thread};

use libtest_mimic::{Arguments, Completion, Failed, Trial};

use crate::group::{GroupFilter, TestGroup};
use crate::times;

#[doc(hidden)]
pub use inventory::submit;

/// The payload with which a skipped test unwinds.
pub(crate) struct TestSkipReason(pub(crate) String);

/// A registered test.
#[doc(hidden)]
pub struct RegisteredTest {
    /// The path of the test function, including the name of the crate.
    pub path: &'static str,
    pub group: Option<TestGroup>,
    /// The reason in `#[ignore = "REASON"]`.
    pub ignore: Option<&'static str>,
    pub run: fn(),
}

impl RegisteredTest {
    /// Returns `None` if this run is about other tests, so that it does not even list this one.
    fn to_trial(&self, groups: GroupFilter, arguments: &Arguments) -> Option<Trial> {
        let name = self.path.split_once("::").map_or(self.path, |(_, name)| name);
        let runnable = match (groups, self.group) {
            (GroupFilter::Only(wanted), group) if group != Some(wanted) => return None,
            (GroupFilter::Ungrouped, Some(group)) => ignored(name, format!("in the group {}", group.name())),
            _ => trial(name, self.run),
        };
        match self.ignore {
            None => Some(runnable),
            Some(_) if arguments.ignored || arguments.include_ignored => {
                Some(runnable.with_ignored_flag(true))
            }
            // With its flag, `libtest_mimic` would print no reason.
            Some(reason) => Some(ignored(name, reason.to_owned())),
        }
    }
}

fn ignored(name: &str, reason: String) -> Trial {
    Trial::ignorable_test(name, move || Ok(Completion::ignored_with(reason)))
}

inventory::collect!(RegisteredTest);

/// Defines `main`, which runs the tests of this target. `main!(mostly_waiting)` runs five tests at a time for every two CPUs.
#[macro_export]
macro_rules! main {
    () => {
        fn main() -> std::process::ExitCode {
            $crate::harness::run(file!(), None)
        }
    };
    (mostly_waiting) => {
        fn main() -> std::process::ExitCode {
            $crate::harness::run(file!(), Some((5 * $crate::harness::cpus()).div_ceil(2)))
        }
    };
}

#[doc(hidden)]
#[macro_export]
macro_rules! register {
    ($group:tt $ignore:tt $(#[$attribute:meta])* async fn $name:ident() $body:block) => {
        $(#[$attribute])*
        fn $name() {
            // With one type for all tests, the runtime's generic code is compiled once, and not for each test.
            let test: ::std::pin::Pin<Box<dyn ::std::future::Future<Output = ()>>> = Box::pin(async $body);
            let mut runtime = ::tokio::runtime::Builder::new_multi_thread();
            let runtime = runtime.worker_threads(2).enable_all().build();
            runtime.expect("a runtime can be started").block_on(test);
        }
        $crate::register!($group $ignore $name);
    };
    ($group:tt $ignore:tt $(#[$attribute:meta])* fn $name:ident() $body:block) => {
        $(#[$attribute])*
        fn $name() $body
        $crate::register!($group $ignore $name);
    };
    ([$($group:ident)?] [$(ignore = $reason:literal)?] $name:ident) => {
        $crate::harness::submit! {
            $crate::harness::RegisteredTest {
                path: concat!(module_path!(), "::", stringify!($name)),
                group: $crate::register!(@option $($crate::group::TestGroup::$group)?),
                ignore: $crate::register!(@option $($reason)?),
                run: $name,
            }
        }
    };
    (@option) => { None };
    (@option $value:expr) => { Some($value) };
}

/// The number of CPUs that this process may use.
pub fn cpus() -> usize {
    thread::available_parallelism().map_or(1, usize::from)
}

/// Runs the registered tests. `root` is the first file of the target, relative to the workspace.
#[doc(hidden)]
pub fn run(root: &str, at_once: Option<usize>) -> ExitCode {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").join(root);
    reject_lost_tests(
        root.parent()
            .filter(|_| root.ends_with("main.rs"))
            .unwrap_or(&root),
    );
    let (flags, _) = split_filters(std::env::args());
    let arguments = Arguments::from_iter(flags);
    let groups = GroupFilter::from_environment();
    let mut trials: Vec<_> = inventory::iter::<RegisteredTest>()
        .filter_map(|test| test.to_trial(groups, &arguments))
        .collect();
    trials.sort_by(|one, other| one.name().cmp(other.name()));
    run_trials(trials, at_once)
}

/// Runs the tests that the command line selects. `at_once` is the default of `--test-threads`, instead of the number of CPUs.
pub fn run_trials(mut trials: Vec<Trial>, at_once: Option<usize>) -> ExitCode {
    let (flags, filters) = split_filters(std::env::args());
    let mut arguments = Arguments::from_iter(flags);
    arguments.test_threads = arguments.test_threads.or(at_once);
    let matches = |name: &str, filter: &String| {
        if arguments.exact {
            name == filter
        } else {
            name.contains(filter)
        }
    };
    trials.retain(|trial| filters.is_empty() || filters.iter().any(|filter| matches(trial.name(), filter)));
    let conclusion = libtest_mimic::run(&arguments, trials);
    times::write();
    conclusion.exit_code()
}

/// Separates the binary's name and its flags from the filters. Rust's harness takes several filters, and `libtest_mimic` only one.
fn split_filters(arguments: impl Iterator<Item = String>) -> (Vec<String>, Vec<String>) {
    const WITH_VALUE: [&str; 6] = [
        "--skip",
        "--test-threads",
        "--color",
        "--format",
        "--logfile",
        "-Z",
    ];
    let mut is_expected = true;
    arguments.partition(|argument| {
        std::mem::replace(&mut is_expected, WITH_VALUE.contains(&argument.as_str()))
            || argument.starts_with('-')
    })
}

/// A test that may skip. It has a thread of its own, because some tests move their thread into another network namespace.
pub fn trial(name: &str, test: impl FnOnce() + Send + 'static) -> Trial {
    let thread = thread::Builder::new().name(name.to_owned());
    let own_name = name.to_owned();
    Trial::ignorable_test(name, move || {
        let began = Instant::now();
        let ended = thread.spawn(test)?.join();
        times::record(own_name, began.elapsed());
        completion(ended)
    })
}

fn completion(ended: thread::Result<()>) -> Result<Completion, Failed> {
    let Err(payload) = ended else {
        return Ok(Completion::Completed);
    };
    if let Some(TestSkipReason(why)) = payload.downcast_ref() {
        return Ok(Completion::ignored_with(why));
    }
    let message = payload.downcast_ref::<String>().map(String::as_str);
    Err(message
        .or_else(|| payload.downcast_ref().copied())
        .unwrap_or("it panicked")
        .into())
}

/// Without Rust's harness, the compiler silently drops functions with its attribute.
fn reject_lost_tests(path: &Path) {
    for entry in fs::read_dir(path).into_iter().flatten().flatten() {
        reject_lost_tests(&entry.path());
    }
    let source = fs::read_to_string(path).unwrap_or_default();
    let is_lost = |line: &str| {
        ["#[test]", "#[tokio::test"]
            .iter()
            .any(|start| line.trim_start().starts_with(start))
    };
    assert!(
        !source.lines().any(is_lost),
        "{} has a test that would not run: mark it with #[test_support::test]",
        path.display()
    );
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::requirements::unsupported;

    #[test]
    fn a_skipped_test_is_counted_as_ignored() {
        let trials = vec![
            trial("passes", || {}),
            trial("skips", || unsupported("no tool")),
            trial("fails", || panic!("on purpose")),
        ];
        let arguments = Arguments::from_iter(["test", "--logfile=/dev/null"]);
        let counts = libtest_mimic::run(&arguments, trials);
        assert_eq!(
            (counts.num_passed, counts.num_ignored, counts.num_failed),
            (1, 1, 1)
        );
    }

    #[test]
    fn flags_and_groups_choose_the_tests_that_run() {
        use GroupFilter::{All, Only, Ungrouped};
        use TestGroup::{Browser, Java};
        const PASSED: (u64, u64) = (1, 0);
        const IGNORED: (u64, u64) = (0, 1);
        const UNLISTED: (u64, u64) = (0, 0);
        let long = Some("long");
        for (group, ignore, groups, flag, expected) in [
            (None, None, Ungrouped, None, PASSED),
            (None, None, All, Some("--ignored"), UNLISTED),
            (None, long, All, None, IGNORED),
            (None, long, Ungrouped, Some("--ignored"), PASSED),
            (None, long, All, Some("--include-ignored"), PASSED),
            (None, None, Only(Java), None, UNLISTED),
            (Some(Java), None, All, None, PASSED),
            (Some(Java), None, Ungrouped, None, IGNORED),
            (Some(Java), long, Ungrouped, Some("--ignored"), IGNORED),
            (Some(Java), long, Only(Java), Some("--include-ignored"), PASSED),
            (Some(Java), None, Only(Browser), None, UNLISTED),
        ] {
            let test = RegisteredTest {
                path: "main::a",
                group,
                ignore,
                run: || {},
            };
            let arguments = Arguments::from_iter(["test", "--logfile=/dev/null"].into_iter().chain(flag));
            let trials = test.to_trial(groups, &arguments).into_iter().collect();
            let counts = libtest_mimic::run(&arguments, trials);
            assert_eq!(
                (counts.num_passed, counts.num_ignored),
                expected,
                "{group:?} {ignore:?} {groups:?} {flag:?}"
            );
        }
    }

    #[test]
    fn any_number_of_filters_is_accepted() {
        let (flags, filters) = split_filters(
            "main a --skip b c --exact --skip=d e"
                .split(' ')
                .map(str::to_owned),
        );
        assert_eq!(flags, ["main", "--skip", "b", "--exact", "--skip=d"]);
        assert_eq!(filters, ["a", "c", "e"]);
    }

    #[test]
    #[should_panic(expected = "has a test that would not run")]
    fn a_test_with_the_usual_attribute_is_refused() {
        reject_lost_tests(&Path::new(env!("CARGO_MANIFEST_DIR")).join("src"));
    }
}
