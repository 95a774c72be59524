package dev.lockstep.block;

import java.lang.annotation.ElementType;
import java.lang.annotation.Inherited;
import java.lang.annotation.Retention;
import java.lang.annotation.RetentionPolicy;
import java.lang.annotation.Target;
import org.junit.jupiter.api.Tag;

/// Marks a test that needs root for namespaces, mounts or loop devices, or a feature that containers and older kernels
/// may lack, such as IPv6. It may also start peers, and runs in `./verify --all`.
@Tag("root")
@Inherited
@Retention(RetentionPolicy.RUNTIME)
@Target({ElementType.TYPE, ElementType.METHOD})
public @interface NeedsRoot {}
