@NullMarked
package dev.lockstep.cluster.guest.domain;

import org.jspecify.annotations.NullMarked;
