/// Crash consistency tests of the hub.
@NullMarked
package dev.lockstep.repagent.hub.storage;

import org.jspecify.annotations.NullMarked;
