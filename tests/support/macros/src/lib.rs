//! The attribute `test_support::test`.

use proc_macro::{Delimiter, Group, TokenStream, TokenTree};

/// Registers a function as a test of `test_support::harness`. An `async` function gets a tokio runtime with two threads.
#[proc_macro_attribute]
pub fn test(arguments: TokenStream, function: TokenStream) -> TokenStream {
    assert!(arguments.is_empty(), "this attribute takes no arguments");
    let mut call: TokenStream = "::test_support::register!".parse().expect("it is a path");
    call.extend([TokenTree::from(Group::new(Delimiter::Brace, function))]);
    call
}
