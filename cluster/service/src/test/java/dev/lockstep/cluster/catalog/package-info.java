@NullMarked
package dev.lockstep.cluster.catalog;

import org.jspecify.annotations.NullMarked;
