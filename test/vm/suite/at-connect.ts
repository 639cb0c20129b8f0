/** The program at connect() before the verifier of Debian's own kernel, on a host with cgroups of version 2 alone. */
import "../../e2e/at-connect.root.test.ts";
