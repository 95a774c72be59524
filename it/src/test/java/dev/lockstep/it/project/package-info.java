/// Tests of the repository itself: the architecture, the links of the manual, and the selection of tests.
@NullMarked
package dev.lockstep.it.project;

import org.jspecify.annotations.NullMarked;
