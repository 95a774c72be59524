@NullMarked
package dev.lockstep.colo.protocol;

import org.jspecify.annotations.NullMarked;
