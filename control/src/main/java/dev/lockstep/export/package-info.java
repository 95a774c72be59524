/// Code that the export types share. The subpackages serve a disk to programs on the same host.
@NullMarked
package dev.lockstep.export;

import org.jspecify.annotations.NullMarked;
