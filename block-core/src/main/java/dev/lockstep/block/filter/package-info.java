/// Filters: devices that pass most requests to one child.
///
/// A filter extends [dev.lockstep.block.filter.FilterDevice] and overrides the requests that it changes. Each has
/// its own subpackage. A device that changes every request, such as a cache or an offset, must not extend it: a
/// method that it failed to override would bypass it.
///
/// [dev.lockstep.block.filter.ResizableFilter] also passes resizing through.
/// [dev.lockstep.block.filter.BlockFilter] is for filters that accept only whole blocks.
@NullMarked
package dev.lockstep.block.filter;

import org.jspecify.annotations.NullMarked;
