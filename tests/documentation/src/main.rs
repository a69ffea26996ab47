//! `documentation`: writes the generated tables of all pages. `documentation man DIRECTORY` writes manual pages there.

use std::process::ExitCode;

use documentation::{man, pages, root};

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
    let result = match arguments.as_slice() {
        [] => pages::write_all(&root()),
        ["man", directory] => man::write(directory.as_ref()),
        _ => {
            eprintln!("usage: documentation [man DIRECTORY]");
            return ExitCode::from(2);
        }
    };
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("documentation: {error}");
            ExitCode::FAILURE
        }
    }
}
