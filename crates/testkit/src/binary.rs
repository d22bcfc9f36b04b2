//! Search for the executable `kvorum`.

use std::env;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

/// Returns the path of the `kvorum` executable that cargo built for the running test.
///
/// Cargo tells a test the paths of its own package's executables, but not those of other packages. So the path is
/// derived from that of the test: `target/<profile>/deps/<test>` and `target/<profile>/kvorum`. Building the whole
/// workspace builds both. If the test was built alone, `kvorum` may be missing or older than its sources: then this
/// panics and says so.
///
/// The variable `KVORUM_TEST_EXECUTABLE` selects another executable, such as a release build, which is not checked.
pub fn executable() -> PathBuf {
    if let Some(named) = env::var_os("KVORUM_TEST_EXECUTABLE") {
        return PathBuf::from(named);
    }
    const ADVICE: &str =
        "build it with `cargo build --workspace --profile test`, as `cargo test --workspace` does";
    let test = env::current_exe().expect("the running test has a path");
    let profile = test
        .ancestors()
        .find(|dir| dir.file_name().is_some_and(|name| name == "deps"))
        .and_then(Path::parent)
        .unwrap_or_else(|| panic!("{} is not where cargo puts tests", test.display()));
    let executable = profile.join(format!("kvorum{}", env::consts::EXE_SUFFIX));
    let Ok(built) = modified(&executable) else {
        panic!("there is no {}: {ADVICE}", executable.display());
    };
    // Next to the executable, cargo writes a list of its sources.
    let sources = fs::read_to_string(profile.join("kvorum.d")).unwrap_or_default();
    for source in sources.split_whitespace().filter(|path| path.ends_with(".rs")) {
        if modified(Path::new(source)).is_ok_and(|changed| changed > built) {
            panic!("{} is older than {source}: {ADVICE}", executable.display());
        }
    }
    executable
}

fn modified(path: &Path) -> std::io::Result<SystemTime> {
    fs::metadata(path)?.modified()
}
