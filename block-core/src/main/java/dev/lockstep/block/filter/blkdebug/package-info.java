/// The `blkdebug` driver, which injects errors at chosen events of a format driver. docs/filters.md lists its
/// options.
///
/// The filter lies between a format and its file. The format reports each event as a
/// [dev.lockstep.block.graph.Step], and rules turn events into errors:
///
/// - A `set-state` rule changes the state, initially 1, when its event occurs.
/// - An `inject-error` rule becomes active when its event occurs in its state. Matching requests then fail until
///   another event activates other rules, or only one request if the rule has `once`.
///
/// A request is judged by the rules that are active when it arrives; with concurrent requests these may stem from
/// another request's event. A request can also be suspended at an event
/// ([dev.lockstep.block.filter.blkdebug.Breakpoints]). One briefly held lock serializes a device's events. Without
/// this filter, reporting an event does nothing.
///
/// The rules of [dev.lockstep.block.filter.fault] instead select requests by type, range or chance, and are meant
/// for programs. Both put `injected fault` in their errors.
@NullMarked
package dev.lockstep.block.filter.blkdebug;

import org.jspecify.annotations.NullMarked;
