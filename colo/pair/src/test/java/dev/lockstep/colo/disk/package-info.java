@NullMarked
package dev.lockstep.colo.disk;

import org.jspecify.annotations.NullMarked;
