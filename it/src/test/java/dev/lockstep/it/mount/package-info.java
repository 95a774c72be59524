/// Tests of mounted volumes and the CSI driver.
@NullMarked
package dev.lockstep.it.mount;

import org.jspecify.annotations.NullMarked;
