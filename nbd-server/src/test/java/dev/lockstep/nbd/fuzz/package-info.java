/// Coverage-guided fuzz tests that use Jazzer.
///
/// The targets are `CodecFuzz`, `ServerFuzz` and `ClientFuzz`, each in the package that it tests. `FuzzTest` runs
/// each for a few seconds, starting from the corpus in `src/test/fuzz`; `-Dlockstep.fuzz.seconds=3600` runs each
/// for an hour. Findings are written to `target/fuzz`, and inputs that add coverage to `target/fuzz/TARGET`. Copy
/// inputs worth keeping into the corpus.
@NullMarked
package dev.lockstep.nbd.fuzz;

import org.jspecify.annotations.NullMarked;
