//! Former names that released programs use.

use crate::hub_shared::HubStats;

/// The former name of [`HubStats`].
#[deprecated(note = "use `HubStats`")]
pub type Figures = HubStats;

/// The former name of [`HubStats`].
#[deprecated(note = "use `HubStats`")]
pub type HubFigures = HubStats;
