/// A real hub and real agents in one JVM, with simulated clocks, drives and links. Tests start with [HubSite].
@NullMarked
package dev.lockstep.repagent.site;

import org.jspecify.annotations.NullMarked;
