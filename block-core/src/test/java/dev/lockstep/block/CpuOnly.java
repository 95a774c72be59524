package dev.lockstep.block;

import java.lang.annotation.ElementType;
import java.lang.annotation.Retention;
import java.lang.annotation.RetentionPolicy;
import java.lang.annotation.Target;
import org.junit.jupiter.api.Tag;

/// Marks a long unit test that only computes: it has no time-out, and starts no program. `./verify --all` runs it in
/// the background at the lowest priority, where it can be stalled for minutes. The tier of the test is unchanged.
@Tag("cpu")
@Retention(RetentionPolicy.RUNTIME)
@Target(ElementType.TYPE)
public @interface CpuOnly {}
