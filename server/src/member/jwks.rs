//! The task that reloads `--external-jwks-file`, and reports the file's state to the doctor.

use std::time::Duration;

use tokio::task::spawn_blocking;
use tokio::time::sleep;

use crate::api::components::Components;

/// The interval at which the file is read again. Certificates have the same.
const RELOAD_INTERVAL: Duration = Duration::from_secs(1);

/// Runs until the member stops. Ends at once for a member without the flag.
pub(super) fn watch(components: &Components) -> impl Future<Output = ()> + use<> {
    let file = components.authenticator.jwks_file();
    let doctor = components.telemetry.doctor.clone();
    async move {
        let Some(file) = file else { return };
        loop {
            doctor.observe_jwks(file.state());
            sleep(RELOAD_INTERVAL).await;
            let reloading = file.clone();
            // After a panic the keys stay as they are, and the next round tries again.
            let _ = spawn_blocking(move || reloading.reload()).await;
        }
    }
}
