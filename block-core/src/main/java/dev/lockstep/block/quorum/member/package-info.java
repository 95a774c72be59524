/// The third layer of the quorum: it opens the children, decides on their
/// [admission][dev.lockstep.block.quorum.member.Admission], and adds, removes and resizes them.
@NullMarked
package dev.lockstep.block.quorum.member;

import org.jspecify.annotations.NullMarked;
