//! Reads the source code of the binaries.

use std::fs;
use std::path::{Path, PathBuf};

/// The code of each source file below `directories`, without tests.
///
/// # Errors
/// When a file cannot be read.
pub fn read(root: &Path, directories: &[&str]) -> Result<Vec<String>, String> {
    let mut code = Vec::new();
    for directory in directories {
        for file in files(&root.join(directory))? {
            let source = fs::read_to_string(&file)
                .map_err(|error| format!("cannot read {}: {error}", file.display()))?;
            code.push(source.split("#[cfg(test)]").next().unwrap_or_default().to_owned());
        }
    }
    Ok(code)
}

/// The source files below a directory, without those of tests.
fn files(directory: &Path) -> Result<Vec<PathBuf>, String> {
    let cannot = |error| format!("cannot read {}: {error}", directory.display());
    let mut found = Vec::new();
    for entry in fs::read_dir(directory).map_err(cannot)? {
        let path = entry.map_err(cannot)?.path();
        if path
            .file_stem()
            .is_some_and(|name| name == "tests" || name == "benches")
        {
            continue;
        }
        if path.is_dir() {
            found.extend(files(&path)?);
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            found.push(path);
        }
    }
    Ok(found)
}
