//! The attribute `test_support::test`.

use proc_macro::{Delimiter, Group, TokenStream, TokenTree};

/// Registers a function as a test of `test_support::harness`. An `async` function gets a tokio runtime with two threads.
///
/// The optional argument is a variant of `TestGroup`. `#[ignore = "REASON"]` works as with Rust's own harness.
#[proc_macro_attribute]
pub fn test(group: TokenStream, function: TokenStream) -> TokenStream {
    let mut function: Vec<TokenTree> = function.into_iter().collect();
    let ignore = take_ignore(&mut function);
    let mut input = TokenStream::new();
    input.extend([enclosed(Delimiter::Bracket, group)]);
    input.extend([enclosed(Delimiter::Bracket, ignore)]);
    input.extend(function);
    let mut call: TokenStream = "::test_support::register!".parse().expect("it is a path");
    call.extend([enclosed(Delimiter::Brace, input)]);
    call
}

fn enclosed(delimiter: Delimiter, tokens: TokenStream) -> TokenTree {
    Group::new(delimiter, tokens).into()
}

/// Removes the attribute `ignore` from a function, and returns the tokens in its brackets.
fn take_ignore(function: &mut Vec<TokenTree>) -> TokenStream {
    let mut pairs = function.windows(2).enumerate();
    let found = pairs.find_map(|(position, pair)| Some((position, as_ignore(pair)?)));
    let Some((position, tokens)) = found else {
        return TokenStream::new();
    };
    function.drain(position..position + 2);
    tokens
}

fn as_ignore(pair: &[TokenTree]) -> Option<TokenStream> {
    let [TokenTree::Punct(sign), TokenTree::Group(brackets)] = pair else {
        return None;
    };
    let name = brackets.stream().into_iter().next()?;
    (*sign == '#' && name.to_string() == "ignore").then(|| brackets.stream())
}
