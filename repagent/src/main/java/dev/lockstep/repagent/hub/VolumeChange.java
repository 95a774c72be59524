package dev.lockstep.repagent.hub;

import java.nio.ByteBuffer;

/// Bytes of a volume that change.
///
/// @param volume its index
/// @param data the new ones, `length` of them; none: zeroes
record VolumeChange(int volume, long offset, long length, ByteBuffer data) {}
