package dev.lockstep.cluster.plan;

import dev.lockstep.colo.machine.Membership;
import java.util.Set;

/// What a running replica knows of its volume.
///
/// @param membership its copy of the membership record
/// @param inSync on the primary, the members that are connected and known to be equal, including itself
public record NodeFacts(boolean primary, Membership membership, Set<String> inSync, long sizeBytes) {}
