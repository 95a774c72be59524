@NullMarked
package dev.lockstep.colo.runtime;

import org.jspecify.annotations.NullMarked;
