/** Registers, finds and calls services in a Quorate cluster, and uses its keys. Begin with {@link quorate.Quorate}. */
package quorate;
