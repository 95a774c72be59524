@NullMarked
package dev.lockstep.colo.verify;

import org.jspecify.annotations.NullMarked;
