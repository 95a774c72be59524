@NullMarked
package dev.lockstep.colo.tracking;

import org.jspecify.annotations.NullMarked;
