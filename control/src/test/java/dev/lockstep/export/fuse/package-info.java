@NullMarked
package dev.lockstep.export.fuse;

import org.jspecify.annotations.NullMarked;
