//! The folders of HTTP paths.

/// The JSON gateway.
pub(super) const GATEWAY: &str = "/v3/";
/// The page of the console, and the folder of its other files.
pub(super) const CONSOLE: &str = "/console";
/// The list of profiles, and their folder.
pub(super) const PROFILES: &str = "/debug/pprof";
