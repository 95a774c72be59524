/// Tests of the syntax for specifying disks and objects.
@NullMarked
package dev.lockstep.image;

import org.jspecify.annotations.NullMarked;
