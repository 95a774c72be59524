/// In-process tests of the storage daemon.
@NullMarked
package dev.lockstep.control;

import org.jspecify.annotations.NullMarked;
