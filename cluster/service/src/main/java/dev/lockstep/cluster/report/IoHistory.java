package dev.lockstep.cluster.report;

import java.util.List;

/// The recent I/O rates of volumes, summed over the clients on all hosts.
///
/// @param stepSeconds the time between two points
/// @param points oldest first; the last is the present. There are fewer than 150 if no host has run for the whole span
/// @param missingHosts the hosts whose clients are not counted, because they do not respond
public record IoHistory(int stepSeconds, List<IoRates> points, List<String> missingHosts) {}
