package dev.lockstep.repagent.hub;

import java.nio.ByteBuffer;

/// A write to a volume.
///
/// @param volume the volume number
/// @param data `length` bytes, or empty for zeroes
record VolumeChange(int volume, long offset, long length, ByteBuffer data) {}
