@NullMarked
package dev.lockstep.colo.integrity;

import org.jspecify.annotations.NullMarked;
