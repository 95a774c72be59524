package dev.lockstep.cluster.report;

import dev.lockstep.cluster.catalog.DriveReport;
import org.jspecify.annotations.Nullable;

/// The status of a drive.
///
/// @param id unique on its host
/// @param path its directory on its host
/// @param driveClass empty if it has none
/// @param state `ok`, `full`, `missing`, `hung` or `failed`; null if its host does not report it
/// @param removing whether its replicas are leaving it
/// @param totalBytes the size of its file system; 0 if unknown
/// @param freeBytes the free space of its file system; 0 if unknown
/// @param provisionedBytes the sum of its replicas' sizes
/// @param replicas how many replicas it has, including those that are leaving
/// @param fault why it cannot be used; null if it can, or its state is unknown
public record DriveStatus(
        String host,
        String id,
        String path,
        String driveClass,
        DriveReport.@Nullable State state,
        boolean removing,
        long totalBytes,
        long freeBytes,
        long provisionedBytes,
        int replicas,
        @Nullable String fault) {}
