/** Hashes of one password, from crypt(3). */
export const PASSWORD = "sesame";

export const hashes = {
  bcrypt: "$2y$05$abcdefghijklmnopqrstuuKcS.CYWVYVaLiiCKrrc0A5s3mGesJ9O",
  costliest: "$2b$10$abcdefghijklmnopqrstuuYoA/Ig5dOcHJ1Uzls.zCgSC7r9v4W76",
  sha256: "$5$saltsalt$Arv3XkXcPR5LHLrzVCBdKV5hwRocYIyFvUvGa9tbc06",
  sha512:
    "$6$rounds=20000$saltsalt$9wXi3OZBOL8gRoA8nNqzGxKqEAir08WBK9aTRraTzAHg6c9zihHf/tahd6hfOsu/96Dhwlvx00YjMgZuqR3Oh.",
};
