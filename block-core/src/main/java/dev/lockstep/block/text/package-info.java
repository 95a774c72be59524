/// Reads the text files that people write: configuration, keys, certificates, rules and VMDK
/// descriptors. Quotes and escapes the names in messages. Internal: not part of the library's API.
@NullMarked
package dev.lockstep.block.text;

import org.jspecify.annotations.NullMarked;
