/// The second layer of the quorum: what is known about each child's ranges, the requests to the children, and the
/// vote on their answers. It does not decide which children belong to the quorum.
@NullMarked
package dev.lockstep.block.quorum.vote;

import org.jspecify.annotations.NullMarked;
