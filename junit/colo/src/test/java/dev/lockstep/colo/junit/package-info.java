@NullMarked
package dev.lockstep.colo.junit;

import org.jspecify.annotations.NullMarked;
