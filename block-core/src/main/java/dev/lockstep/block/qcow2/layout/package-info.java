/// The on-disk format of qcow2: conversion between records and big-endian bytes.
///
/// This package does no I/O. It is the only one that the engine, the creator and the checker share, so
/// that the checker is an independent test of the engine.
///
/// **Every number from an image is validated here** before it is used. A parsed record has aligned
/// offsets within the format's range, counts within the limits below, and names that are text. Errors
/// use the specification's field names.
///
/// **Limits** are the same as QEMU's, and bound the cost of opening an image: clusters of 512 bytes to
/// 2 MiB, an L1 table of 32 MiB, a refcount table of 8 MiB, backing file names of 1023 bytes, 65536
/// snapshots in a table of 64 MiB, and 65535 bitmaps.
@NullMarked
package dev.lockstep.block.qcow2.layout;

import org.jspecify.annotations.NullMarked;
