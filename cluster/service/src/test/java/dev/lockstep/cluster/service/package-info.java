@NullMarked
package dev.lockstep.cluster.service;

import org.jspecify.annotations.NullMarked;
