package dev.lockstep.control.command;

import java.lang.annotation.ElementType;
import java.lang.annotation.Retention;
import java.lang.annotation.RetentionPolicy;
import java.lang.annotation.Target;

/// Marks a record component whose own components are arguments of the command, like a QAPI base
/// type. Several commands can share arguments this way.
@SuppressWarnings("InvalidBlockTag")
@Retention(RetentionPolicy.RUNTIME)
@Target(ElementType.RECORD_COMPONENT)
public @interface Base {}
