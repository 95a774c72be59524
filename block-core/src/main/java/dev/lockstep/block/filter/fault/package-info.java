/// Fault injection for tests.
///
/// [dev.lockstep.block.filter.fault.FaultDevice] delays, holds or fails the requests that match a
/// [dev.lockstep.block.filter.fault.Fault]. A [dev.lockstep.block.filter.fault.Trigger] selects them by operation,
/// range, count or probability. Every injected error contains the words `injected fault`.
@NullMarked
package dev.lockstep.block.filter.fault;

import org.jspecify.annotations.NullMarked;
