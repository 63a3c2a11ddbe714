# The search lists these pages after those for users.
search:
  boost: 0.01
