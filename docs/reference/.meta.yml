# The search lists a guide before the many headings of the reference that match equally well.
search:
  boost: 0.3
