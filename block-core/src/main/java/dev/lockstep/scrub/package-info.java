/// Scheduled comparisons of a disk's copies: the settings, the schedule and the stored record that a quorum, a pair
/// and a cluster share. [Scrub] runs them for one disk.
@NullMarked
package dev.lockstep.scrub;

import org.jspecify.annotations.NullMarked;
