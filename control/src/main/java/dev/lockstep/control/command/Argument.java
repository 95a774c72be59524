package dev.lockstep.control.command;

import java.lang.annotation.ElementType;
import java.lang.annotation.Retention;
import java.lang.annotation.RetentionPolicy;
import java.lang.annotation.Target;

/// Describes one argument of a [Command], that is, one component of its record.
@SuppressWarnings("InvalidBlockTag")
@Retention(RetentionPolicy.RUNTIME)
@Target(ElementType.RECORD_COMPONENT)
public @interface Argument {
    /// The description for users, as a sentence; empty if QEMU's reference describes the argument.
    String value() default "";

    /// The default value as JSON; empty if the argument is required or nullable.
    String otherwise() default "";

    /// The argument's name, if the component cannot have that name; otherwise empty.
    String name() default "";
}
