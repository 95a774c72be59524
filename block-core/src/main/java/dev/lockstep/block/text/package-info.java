/// Reads the text files that people write: configuration, keys, certificates, rules and VMDK
/// descriptors. Internal: not part of the library's API.
@NullMarked
package dev.lockstep.block.text;

import org.jspecify.annotations.NullMarked;
