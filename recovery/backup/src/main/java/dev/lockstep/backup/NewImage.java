package dev.lockstep.backup;

import org.jspecify.annotations.Nullable;
/// A qcow2 image that is to be added to a repository, or to replace one of its images.
///
/// @param file the name that it gets once it is committed
/// @param sizeBytes the size of the disk; qcow2 rounds it up to whole sectors
/// @param backing the name of its backing file, or null

record NewImage(String file, long sizeBytes, @Nullable String backing, boolean compressed, boolean encrypted) {}
