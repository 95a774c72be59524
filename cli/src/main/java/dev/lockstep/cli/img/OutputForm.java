package dev.lockstep.cli.img;

/// The values of `--output`.
enum OutputForm {
    /// For people.
    HUMAN,
    /// For programs.
    JSON
}
