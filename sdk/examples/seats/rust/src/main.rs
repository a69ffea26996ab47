//! Seat reservations that expire unless they are confirmed.

fn main() {}
