@NullMarked
package dev.lockstep.cluster.importer;

import org.jspecify.annotations.NullMarked;
