package dev.lockstep.colo.integrity;

/// Why damage to a node's disk may have gone unnoticed.
///
/// @param text the cause, with the remedy
/// @param disabled whether the node neither checks nor computes checksums until it is restarted
public record ChecksumWarning(String text, boolean disabled) {}
