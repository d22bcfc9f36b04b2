//! Members inside another program: their settings, services, metrics and errors, and that nothing of them stays.

mod cluster;
mod leftovers;
mod manual;
mod many;
mod observed;
mod services;
mod state;
