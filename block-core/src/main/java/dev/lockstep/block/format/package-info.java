/// Code shared by the image formats: the image file ([HostFile], and [FreshFile] for a new image), the
/// backing image ([Backing], [Parent]), extent lists ([Extents]), and the types of consistency checks
/// ([Findings], [CheckResult], [Repair], [MemoryBudget], [Counts]).
@NullMarked
package dev.lockstep.block.format;

import org.jspecify.annotations.NullMarked;
