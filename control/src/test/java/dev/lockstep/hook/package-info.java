@NullMarked
package dev.lockstep.hook;

import org.jspecify.annotations.NullMarked;
