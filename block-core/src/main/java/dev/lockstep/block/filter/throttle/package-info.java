/// The `throttle` driver: IOPS and bandwidth limits for one device or a group, as in QEMU.
///
/// Each limit is a leaky bucket. Requests fill it, it drains at the average rate, and a request waits while it is
/// full. A burst limit has a larger bucket, plus a second one that enforces the burst rate if bursts may exceed one
/// second.
///
/// A [dev.lockstep.block.filter.throttle.ThrottleGroup] owns the buckets, and each
/// [dev.lockstep.block.filter.throttle.ThrottleDevice] is a member of one group. Members are served round-robin,
/// and each member's requests in order. Reads never wait for a write limit.
@NullMarked
package dev.lockstep.block.filter.throttle;

import org.jspecify.annotations.NullMarked;
