//! Scenarios over whole members and clusters. One binary holds them all, because each links the whole server.

mod auth;
mod backup;
mod client;
mod cluster;
mod damage;
mod deployments;
mod first_light;
mod gateway;
mod history;
mod leases;
mod migration;
mod operators;
mod outside;
mod power_loss;
mod released;
mod repair;
mod tls;
mod transitions;
mod upgrade;
mod watch;
