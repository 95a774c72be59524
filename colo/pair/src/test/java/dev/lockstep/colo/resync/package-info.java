@NullMarked
package dev.lockstep.colo.resync;

import org.jspecify.annotations.NullMarked;
