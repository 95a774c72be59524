package dev.lockstep.colo.machine;

import java.util.Optional;

/// What a member keeps in its state file besides its [DurableRecord].
///
/// @param name the member that the disk belongs to
/// @param membership the newest membership record that the node has seen; empty while a pair is being converted
public record Enrolment(String name, Optional<Membership> membership) {}
