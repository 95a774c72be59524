/// The devices and exports of a daemon, and the resolution of the names by which commands refer to
/// nodes.
@NullMarked
package dev.lockstep.control.lookup;

import org.jspecify.annotations.NullMarked;
