@NullMarked
package dev.lockstep.csi;

import org.jspecify.annotations.NullMarked;
