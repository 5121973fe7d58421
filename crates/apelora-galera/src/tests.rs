//! Table tests. `tests/model` checks the protocol as a whole.

mod admission;
mod site;
